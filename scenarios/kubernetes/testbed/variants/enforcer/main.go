// enforcer runs kube-router's controller for NetworkPolicies on one node, as k3s does. It takes kube-router's options. The
// whole of kube-router would take minutes more to compile.
package main

import (
	"log"
	"maps"
	"strings"
	"sync"

	"github.com/cloudnativelabs/kube-router/v2/pkg/controllers/netpol"
	"github.com/cloudnativelabs/kube-router/v2/pkg/healthcheck"
	"github.com/cloudnativelabs/kube-router/v2/pkg/options"
	"github.com/cloudnativelabs/kube-router/v2/pkg/utils"
	"github.com/spf13/pflag"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
)

// familySets keeps a handler to the sets of its IP family. In kube-router 2.1.0 each handler saves the sets of both families,
// and later restores outdated members over those that the other handler has just written.
type familySets struct {
	utils.IPSetHandler
	isIPv6 bool
}

func (handler familySets) Save() error {
	err := handler.IPSetHandler.Save()
	maps.DeleteFunc(handler.Sets(), func(name string, _ *utils.Set) bool {
		return strings.HasPrefix(name, utils.IPv6SetPrefix) != handler.isIPv6
	})
	return err
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	config := options.NewKubeRouterConfig()
	config.AddFlags(pflag.CommandLine)
	pflag.Parse()
	client := must(kubernetes.NewForConfig(must(clientcmd.BuildConfigFromFlags(config.Master, config.Kubeconfig))))
	factory := informers.NewSharedInformerFactory(client, 0)
	pods := factory.Core().V1().Pods().Informer()
	namespaces := factory.Core().V1().Namespaces().Informer()
	policies := factory.Networking().V1().NetworkPolicies().Informer()
	never := make(chan struct{})
	factory.Start(never)
	factory.WaitForCacheSync(never)

	tables, sets, err := netpol.NewIPTablesHandlers(config)
	if err != nil {
		log.Fatal(err)
	}
	for family, handler := range sets {
		sets[family] = familySets{handler, family == "IPv6"}
	}
	controller := must(netpol.NewNetworkPolicyController(client, config, pods, policies, namespaces, &sync.Mutex{}, tables, sets))
	must(pods.AddEventHandler(controller.PodEventHandler))
	must(namespaces.AddEventHandler(controller.NamespaceEventHandler))
	must(policies.AddEventHandler(controller.NetworkPolicyEventHandler))

	heartbeats := make(chan *healthcheck.ControllerHeartbeat)
	var running sync.WaitGroup
	running.Add(1)
	go controller.Run(heartbeats, never, &running)
	// The controller waits until each heartbeat is read.
	for range heartbeats {
	}
}
